//! Rewrites a parsed template to use our field lookup and text conversion: `{{.Spec.Name}}` becomes `{{field . "Spec"
//! "Name" | text}}`.

use gotmpl::parse::{CommandNode, Expr, ListNode, Node, PipeNode, Pos};

use super::{field, function, template::TemplateError};

pub(super) fn prepare(list: &mut ListNode) -> Result<(), TemplateError> {
    list.nodes.iter_mut().try_for_each(node)
}

fn node(node: &mut Node) -> Result<(), TemplateError> {
    match node {
        Node::Text(text) => {
            text.text = unescaped(&text.text).into();
            Ok(())
        }
        Node::Action(action) => {
            pipe(&mut action.pipe)?;
            // What is assigned is not printed.
            if action.pipe.decl.is_empty() {
                let text = Expr::Identifier(action.pos, function::TEXT.into());
                action.pipe.commands.push(command(action.pos, vec![text]));
            }
            Ok(())
        }
        Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
            pipe(&mut branch.pipe)?;
            prepare(&mut branch.body)?;
            branch.else_body.as_mut().map_or(Ok(()), prepare)
        }
        Node::Template(call) => call.pipe.as_mut().map_or(Ok(()), pipe),
        Node::List(list) => prepare(list),
        Node::Define(_) | Node::Break(_) | Node::Continue(_) => Ok(()),
    }
}

/// Expands `\t` and `\n`, which the shell passes literally.
pub(super) fn unescaped(text: &str) -> String {
    text.replace(r"\t", "\t").replace(r"\n", "\n")
}

fn pipe(pipe: &mut PipeNode) -> Result<(), TemplateError> {
    pipe.commands.iter_mut().try_for_each(|command| {
        // Docker's `{{.Label "name"}}`.
        if let [Expr::Field(at, _), _, ..] = command.args.as_slice() {
            let index = Expr::Identifier(*at, "index".into());
            command.args.insert(0, index);
        }
        command.args.iter_mut().try_for_each(expression)
    })
}

fn expression(expression: &mut Expr) -> Result<(), TemplateError> {
    match expression {
        Expr::Field(at, names) => *expression = lookup(*at, Expr::Dot(*at), names),
        Expr::Variable(at, variable, names) if !names.is_empty() => {
            let variable = Expr::Variable(*at, variable.clone(), Vec::new());
            *expression = lookup(*at, variable, names);
        }
        Expr::Chain(at, object, names) => {
            self::expression(object)?;
            *expression = lookup(*at, (**object).clone(), names);
        }
        Expr::Pipe(_, inner) => pipe(inner)?,
        Expr::Identifier(_, name) => function::check(name)?,
        Expr::Dot(_)
        | Expr::Variable(..)
        | Expr::String(..)
        | Expr::Number(..)
        | Expr::Bool(..)
        | Expr::Nil(_) => {}
    }
    Ok(())
}

/// `(field OBJECT "A" "B")`.
fn lookup<N: AsRef<str>>(at: Pos, object: Expr, names: &[N]) -> Expr {
    let names = names
        .iter()
        .map(|name| Expr::String(at, name.as_ref().into()));
    let words = [Expr::Identifier(at, field::NAME.into()), object];
    let pipe = PipeNode {
        pos: at,
        decl: Vec::new(),
        commands: vec![command(at, words.into_iter().chain(names).collect())],
        is_assign: false,
    };
    Expr::Pipe(at, pipe)
}

fn command(pos: Pos, args: Vec<Expr>) -> CommandNode {
    CommandNode { pos, args }
}
